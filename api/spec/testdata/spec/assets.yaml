name: report
schedule:
  - assets: {any: [[orders, "s3://lake/rates"], fixes]}
  - {name: nightly, cron: 0 2 * * *, assets: stock}
catchup: {mode: all, skip_paused: true}
params: {asset_events: {type: map, default: {}}}
tasks:
  - {id: build, run: ./build, outlets: [report, log], depends_on_past: last_run}
