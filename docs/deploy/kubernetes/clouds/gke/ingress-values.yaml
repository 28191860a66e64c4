# Add to ../../ingress-values.yaml for GKE's Ingress. Not run on GKE.
#
# First apply backend-config.yaml, and let Google's health checks reach port 8003. In
# proxy.trusted-proxies, list the ranges of Google's proxies and the load balancer's public address.
server:
  service:
    annotations:
      # Selects backend-config.yaml.
      cloud.google.com/backend-config: '{"default": "pico"}'
      # The load balancer must connect directly to the pods, or it cannot check their admin port.
      cloud.google.com/neg: '{"ingress": true}'
  config:
    # Longer than two failed health checks.
    drain-delay: 20s
