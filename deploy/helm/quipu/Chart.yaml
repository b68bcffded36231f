apiVersion: v2
name: quipu
description: A Quipu cluster, with built-in replication or on your PostgreSQL, etcd or ZooKeeper.
type: application
version: 2.0.0
appVersion: 2.0.0
kubeVersion: ">=1.23.0-0"
annotations:
  licenses: Apache-2.0
