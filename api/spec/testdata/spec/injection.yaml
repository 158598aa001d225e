name: injection
params: {day: monday}
tasks:
  - id: a
    run: |
      echo start
      echo "${{ params.day }}"
