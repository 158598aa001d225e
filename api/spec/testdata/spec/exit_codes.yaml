name: w
tasks:
  - {id: low, run: x, exit_codes: {skip: 1, reschedule: 143}}
  - {id: same, run: x, exit_codes: {skip: 9, reschedule: 9}}
  - {id: web, http: "http://example.com", exit_codes: {skip: 9}}
  - {id: box, docker: {image: alpine}, exit_codes: {skip: 9}}
  - {id: file, wait: {file: /a}, exit_codes: {skip: 9}}
  - {id: nothing, noop: true, exit_codes: {skip: 9}}
