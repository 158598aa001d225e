name: needs
tasks:
  - id: extract
    run: "true"
  - id: load
    needs: extrcat
    run: "true"
  - id: check
    depends_on: [load, laod, nothing-like-it, load]
    run: "true"
  - id: load
    run: "true"
  - id: bad
    needs: {load: true}
    run: "true"
  - id: listed
    needs: [[load]]
    run: "true"
