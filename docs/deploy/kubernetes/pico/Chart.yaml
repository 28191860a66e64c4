apiVersion: v2
name: pico
description: A clustered reverse tunnel for services behind NAT or a firewall
type: application
version: 0.2.0
appVersion: 0.2.0
