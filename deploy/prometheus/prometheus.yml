# Scrapes a Telegraft cluster that uses TLS. Relative paths start at this file's directory. See docs/operations/monitoring.md.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yml

# To be notified, run an Alertmanager, for example with alertmanager.yml:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["localhost:9093"]

scrape_configs:
  # One job per cluster. The alerts and the dashboard expect "telegraft" in its name.
  - job_name: telegraft
    scheme: https  # without TLS, remove this line and tls_config
    tls_config:
      ca_file: ca.pem  # from `telegraft certs`
    # /metrics needs no token, even where users must log in.
    static_configs:
      # The HTTP address of every node, not the proxy's. Each host must be in that node's certificate.
      - targets: ["10.0.0.1:8101", "10.0.0.2:8101", "10.0.0.3:8101"]
