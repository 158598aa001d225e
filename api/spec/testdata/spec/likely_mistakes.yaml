# Valid tasks that probably do not do what the author intended.
name: likely-mistakes
schedule:
  - {cron: "@daily", end: 2001-01-01}
  - {name: once, at: 2001-01-01}
tasks:
  - {id: left_out, disabled: true, run: echo "a=1" >> "$QUORATE_OUTPUT"}
  - id: reads_it
    needs: left_out
    env:
      A: ${{ tasks.left_out.outputs.a }}
      B: ${{ tasks.left_out.outputs.a | default("") }}
    run: echo "$A"
  - id: python
    run: |
      #!/usr/bin/env python3
      print("a")
  - {id: perl, run: "#!/usr/bin/perl -w\nprint 1"}
  - {id: bash, run: "#!/bin/bash\necho a"}
  - {id: told, shell: python3, run: "#!/usr/bin/env python3\nprint(1)"}
  - id: github
    run: |
      echo "a=1" >> "$GITHUB_OUTPUT"
      echo "::set-output name=a::1"
