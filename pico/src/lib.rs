//! A clustered reverse tunnel for HTTP and TCP services behind NAT or a firewall.
