# Settings for the whole cluster. `quorate apply .` stores them before the workflows.
# This file can declare pools, calendars, variables, environments and channels.
# It can also set the `timezone` of workflows that name none.
variables:
  currency: EUR
