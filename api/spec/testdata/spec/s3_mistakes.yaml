triggers:
  - file: s3://lake/in/*.csv
  - file:
      path: s3://lake/in/*.csv
      access_key_id: ${{ vars.ID }}
      secret_access_key: ${{ secrets.KEY }}
      ca: /etc/ssl/lake.pem
tasks:
  - id: local
    wait: {file: {path: /data/in, region: eu-west-1}}
  - id: exposed
    wait:
      file:
        path: s3://lake
        endpoint: minio:9000
        access_key_id: reader
        secret_access_key: plain
