name: load
params: {region: {type: string, enum: [eu, us]}}
concurrency:
  limit: 2
  overlap_policy: replace
  group: ${{ params.region }}
run: ./load
