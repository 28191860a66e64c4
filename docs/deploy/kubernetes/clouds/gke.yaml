# Add to public-values.yaml on Google Kubernetes Engine. Not run on GKE.
server:
  service:
    # A passthrough load balancer that is based on a backend service, which can mix TCP and UDP.
    loadBalancerClass: networking.gke.io/l4-regional-external
  config:
    # Leaves the load balancer's health checks time to notice that a pod is stopping.
    drain-delay: 20s
