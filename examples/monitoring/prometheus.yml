# Scrape every node. Each reports its own disk and worker, and some metrics come only from the
# leader.
global: {scrape_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: quorate
    # The token sees only the namespaces that it lists:
    # quorate token create prometheus --metrics-only > quorate.token
    authorization: {credentials_file: quorate.token}
    # quorate cluster ca > quorate-ca.pem
    # Remove these two lines for servers on loopback or with --insecure.
    scheme: https
    tls_config: {ca_file: quorate-ca.pem}
    static_configs:
      - targets: ["10.0.0.1:8780", "10.0.0.2:8780", "10.0.0.3:8780"]
