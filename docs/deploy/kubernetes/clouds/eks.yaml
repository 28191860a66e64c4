# Add to public-values.yaml on Amazon EKS. Not run on EKS.
#
# This file needs the AWS Load Balancer Controller 2.13 or later, and the Amazon VPC CNI. It does
# not cover the legacy controller or EKS Auto Mode.
#
# First label the release's namespace, or a rolling update can stop all old pods before the load
# balancer sends traffic to a new one:
#
#   kubectl label namespace default elbv2.k8s.aws/pod-readiness-gate-inject=enabled
#
# - If the cluster has no default storage class, set server.storage.className.
# - The load balancer has a host name instead of an address. Use alias records in Route 53, or
#   assign Elastic IP addresses with the annotation aws-load-balancer-eip-allocations.
# - Each public port counts toward your account's quota of listeners.
# - Do not set the annotation aws-load-balancer-proxy-protocol. It covers port 53 too, where Pico
#   rejects the header.
server:
  service:
    loadBalancerClass: service.k8s.aws/nlb
    annotations:
      # The default is an internal load balancer.
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      # Port 53 and the public ports use one number for TCP and UDP.
      service.beta.kubernetes.io/aws-load-balancer-enable-tcp-udp-listener: "true"
      # By default, IP targets do not receive the addresses of clients.
      service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: preserve_client_ip.enabled=true
      service.beta.kubernetes.io/aws-load-balancer-attributes: load_balancing.cross_zone.enabled=true
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: http
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "8003"
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /ready
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-interval: "10"
      service.beta.kubernetes.io/aws-load-balancer-healthcheck-unhealthy-threshold: "2"
  config:
    # Longer than two failed health checks.
    drain-delay: 25s
