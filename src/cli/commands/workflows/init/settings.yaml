# Settings for the whole cluster. `quorate apply .` stores them before the workflows.
# This file can declare pools, calendars, variables, environments and channels.
variables:
  currency: EUR
