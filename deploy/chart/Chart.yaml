apiVersion: v2
name: mknet
description: The network of pods and child kernels
version: 0.11.0
appVersion: "0.11"
kubeVersion: ">= 1.30.0-0"
