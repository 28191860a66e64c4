# promtool test rules alerts-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 30s

tests:
  - name: a healthy cluster fires no alerts, even during a rolling restart
    interval: 30s
    input_series:
      - { series: 'up{job="pico", instance="1"}', values: "1x20 0 1x20" }
      - { series: 'pico_ready{job="pico", instance="1"}', values: "1x18 0 0 _ 1x20" }
      - { series: 'pico_ready{job="pico", instance="2"}', values: "1x41" }
      - { series: 'pico_cluster_nodes{job="pico", instance="1", state="alive"}', values: "2x20 _ 2x20" }
      - { series: 'pico_cluster_nodes{job="pico", instance="2", state="alive"}', values: "2x20 1 2x20" }
      - { series: 'pico_requests_accepted_total{job="pico", instance="2"}', values: "0+3000x41" }
      - { series: 'pico_requests_failed_total{job="pico", instance="2", code="no_upstream"}', values: "0+3x41" }
      - { series: 'pico_requests_failed_total{job="pico", instance="2", code="missing_endpoint"}', values: "0+900x41" }
      - { series: 'pico_tunnels{job="pico", instance="2"}', values: "10x41" }
      - { series: 'pico_tunnels_closed_total{job="pico", instance="2", code="draining"}', values: "0+10x41" }
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="2", port="proxy"}', values: "2592000x41" }
    alert_rule_test: &silent
      - { eval_time: 11m, alertname: PicoNodeGone }
      - { eval_time: 11m, alertname: PicoNodeNotReady }
      - { eval_time: 11m, alertname: PicoNobodyReady }
      - { eval_time: 11m, alertname: PicoAllNodesDown }
      - { eval_time: 19m, alertname: PicoRequestsFail }
      - { eval_time: 19m, alertname: PicoClusterInPieces }
      - { eval_time: 19m, alertname: PicoNodeDied }
      - { eval_time: 19m, alertname: PicoTunnelsAreCut }
      - { eval_time: 19m, alertname: PicoCertificateEnds }

  - name: a target that is not Pico fires no alerts when it is down
    interval: 30s
    input_series:
      - { series: 'up{job="other", instance="1"}', values: "0x40" }
    alert_rule_test: *silent

  - name: cluster failures fire alerts
    interval: 30s
    input_series:
      - { series: 'up{job="pico", instance="1"}', values: "1x10 0x30" }
      - { series: 'pico_ready{job="pico", instance="1"}', values: "1x10 _x30" }
      - { series: 'pico_ready{job="pico", instance="2"}', values: "1x40" }
      - { series: 'pico_ready{job="pico", instance="3"}', values: "1x40" }
      - { series: 'pico_cluster_nodes{job="pico", instance="2", state="alive"}', values: "1x40" }
      - { series: 'pico_cluster_nodes{job="pico", instance="3", state="alive"}', values: "2x40" }
      - { series: 'pico_gossip_deaths_total{job="pico", instance="3"}', values: "0x30 1x10" }
      - { series: 'pico_requests_accepted_total{job="pico", instance="2"}', values: "0+3000x40" }
      - { series: 'pico_requests_failed_total{job="pico", instance="2", code="no_upstream"}', values: "0+300x40" }
      - { series: 'pico_tunnels{job="pico", instance="2"}', values: "10x41" }
      - { series: 'pico_tunnels_closed_total{job="pico", instance="2", code="connection_lost"}', values: "0+10x41" }
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="2", port="proxy"}', values: "87540x40" }
    alert_rule_test:
      - eval_time: 19m
        alertname: PicoNodeGone
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations:
              summary: 1 is down or unreachable
              description: The process has exited, or Prometheus cannot reach its admin port.
      - eval_time: 19m
        alertname: PicoRequestsFail
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations:
              summary: 10 requests per second are failing in pico
              description: Check the code label of pico_requests_failed_total, and look it up in spec/errors.md.
      - eval_time: 19m
        alertname: PicoClusterInPieces
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations:
              summary: Cluster pico is partitioned
              description: >-
                Some nodes return no_upstream for endpoints that other nodes serve. Check cluster.join,
                the cluster keys, and that the gossip port is open between all nodes for UDP and TCP.
      - eval_time: 19m
        alertname: PicoNodeDied
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: A node in pico was declared dead
              description: "Run `pico status nodes` to identify the node. A graceful shutdown does not trigger this alert."
      - eval_time: 19m
        alertname: PicoTunnelsAreCut
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: Agents in pico are repeatedly losing their tunnels
              description: >-
                A proxy or load balancer in front of the nodes may be closing connections after a fixed
                time, such as 30 s. See docs/deploy/proxies.
      - eval_time: 19m
        alertname: PicoCertificateEnds
        exp_alerts:
          - exp_labels: { job: pico, instance: "2", port: proxy, severity: page }
            exp_annotations:
              summary: A certificate for port proxy on 2 expires in 1d 0h 0m 0s
              description: Find the certificate with pico status certificates, and renew it.

  - name: problems that a node reports about itself fire alerts
    interval: 30s
    input_series:
      - { series: 'pico_ready{job="pico", instance="1"}', values: "0x40" }
      - { series: 'pico_gossip_behind_logs{job="pico", instance="1"}', values: "2x40" }
      - { series: 'pico_links{job="pico", instance="1", state="avoided"}', values: "1x40" }
      - { series: 'pico_connections_dropped_total{job="pico", instance="1"}', values: "0+5x40" }
      - { series: 'pico_workers_silent{job="pico", instance="1"}', values: "1x40" }
    alert_rule_test:
      - eval_time: 19m
        alertname: PicoNodeNotReady
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations:
              summary: 1 is not ready
              description: The process is running, but /ready returns 503, so load balancers skip the node.
      - eval_time: 19m
        alertname: PicoNobodyReady
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations: { summary: No node in pico is ready }
      - eval_time: 19m
        alertname: PicoGossipBehind
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations: { summary: 1 is missing endpoint updates from other nodes }
      - eval_time: 19m
        alertname: PicoLinksFail
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", state: avoided, severity: ticket }
            exp_annotations:
              summary: 1 cannot forward requests to some nodes
              description: Gossip reaches these nodes, but TCP connections to their gossip port fail.
      - eval_time: 19m
        alertname: PicoConnectionsDropped
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: page }
            exp_annotations:
              summary: 1 is dropping connections because of a limit
              description: Raise proxy.limit.connections and the file descriptor limit, or add nodes.
      - eval_time: 19m
        alertname: PicoWorkerStuck
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: page }
            exp_annotations:
              summary: A worker on 1 is not responding
              description: Requests on this worker are stalled. Restart the node, and report a bug with its log.

  - name: a cluster without live nodes pages until a node returns
    interval: 30s
    input_series:
      - { series: 'up{job="static", instance="1"}', values: "1x10 0x3000 1x10" }
      - { series: 'pico_ready{job="static", instance="1"}', values: "1x10 stale _x3000 1x10" }
      # Service discovery removes this target.
      - { series: 'up{job="pods", instance="2"}', values: "1x10 stale" }
      - { series: 'pico_ready{job="pods", instance="2"}', values: "1x10 stale" }
    promql_expr_test:
      - expr: &down count by (job) (ALERTS{alertname="PicoAllNodesDown", alertstate="firing", severity="page"})
        eval_time: 7m
        exp_samples: [{ labels: '{job="static"}', value: 1 }, { labels: '{job="pods"}', value: 1 }]
      - { expr: *down, eval_time: 25h, exp_samples: [{ labels: '{job="static"}', value: 1 }] }
      - { expr: *down, eval_time: 25h8m, exp_samples: [] }

  - name: a failing renewal fires one alert for the cluster, and a brief failure fires none
    interval: 5m
    input_series:
      - { series: 'pico_acme_certificates{job="pico", instance="1", state="valid"}', values: "5x20" }
      - { series: 'pico_acme_certificates{job="pico", instance="1", state="failing"}', values: "1x3 0x3 2x12" }
      - { series: 'pico_acme_certificates{job="pico", instance="2", state="failing"}', values: "1x3 0x3 2x12" }
    alert_rule_test:
      - { eval_time: 15m, alertname: PicoAcmeFailing }
      - { eval_time: 60m, alertname: PicoAcmeFailing }
      - eval_time: 75m
        alertname: PicoAcmeFailing
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: Pico cannot obtain or renew the certificates of 2 names
              description: Existing certificates stay in use. pico status certificates shows the names and the errors.

  - name: alerts for a certificate depend on its lifetime
    interval: 5m
    input_series:
      # A certificate for 8 hours, whose renewal is overdue after 6 hours.
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="1", port="proxy"}', values: "28800x110" }
      - { series: 'pico_certificate_renew_by_seconds{job="pico", instance="1", port="proxy"}', values: "21600x110" }
    promql_expr_test:
      - { expr: &severities count by (severity) (ALERTS), eval_time: 5h55m, exp_samples: [] }
      - { expr: *severities, eval_time: 6h55m, exp_samples: [{ labels: '{severity="ticket"}', value: 1 }] }
      - expr: *severities
        eval_time: 7h5m
        exp_samples: &both [{ labels: '{severity="ticket"}', value: 1 }, { labels: '{severity="page"}', value: 1 }]
      - { expr: *severities, eval_time: 9h, exp_samples: *both }
