tasks: [{id: hi, run: echo hi}]
