# Add to public-values.yaml on Google Kubernetes Engine. Not run on GKE.
#
# This file needs a mixed-protocol load balancer, which Google documents as a preview for clusters
# that were created with version 1.34.1-gke.2190000 or later and have the HttpLoadBalancing add-on.
# On other clusters, use acme.dns.command and no public ports, or run behind an Ingress.
server:
  service:
    # A passthrough load balancer that is based on a backend service, which can mix TCP and UDP.
    loadBalancerClass: networking.gke.io/l4-regional-external
  config:
    # Leaves the load balancer's health checks time to notice that a pod is stopping.
    drain-delay: 20s
