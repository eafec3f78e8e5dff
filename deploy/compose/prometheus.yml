global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: flotilla
    static_configs:
      - targets: ["node1:5001", "node2:5001", "node3:5001"]
