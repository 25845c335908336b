package config

// ClusterDir is the directory of package cluster, below stateDir.
const ClusterDir = "kubernetes"
