"""Connects Patroni, etcd and pgBackRest to a service with three replicas. Patroni decides every failover."""
