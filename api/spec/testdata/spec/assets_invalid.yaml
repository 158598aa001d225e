name: report
schedule:
  - {assets: []}
  - {name: b, assets: {all: [a], any: [b]}}
  - {name: c, assets: a, calendar: workdays}
tasks:
  - {id: build, run: ./build, outlets: ["${{ params.a }}", ""]}
