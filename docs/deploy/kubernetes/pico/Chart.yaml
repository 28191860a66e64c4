apiVersion: v2
name: pico
description: A clustered reverse tunnel for services behind NAT or a firewall
type: application
version: 0.1.6
appVersion: 0.1.6
