# Posts alerts to a Telegraft chat. See docs/chat/webhooks.md.
route:
  receiver: chat
  group_by: [alertname, job]
  group_wait: 10s
  group_interval: 1m

receivers:
  - name: chat
    slack_configs:
      - api_url_file: /etc/prometheus/webhook-url  # holds the webhook's URL
        send_resolved: true
        # If the URL's certificate is from `telegraft certs`:
        # http_config: {tls_config: {ca_file: /etc/prometheus/ca.pem}}
        # Firing alerts notify the chat's members. A message with only resolved ones does not.
        pretext: "{{ if .Alerts.Firing }}<!channel>{{ end }}"
        title: "{{ .GroupLabels.alertname }}"
        text: |-
          {{ range .Alerts.Firing }}*Firing ({{ .Labels.severity }}):* {{ .Annotations.summary }}
          {{ .Annotations.description }}
          {{ end }}{{ range .Alerts.Resolved }}*Resolved:* {{ .Annotations.summary }}
          {{ end }}
