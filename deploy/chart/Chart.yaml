apiVersion: v2
name: mknet
description: The network of pods and child kernels
version: 0.12.0
appVersion: "0.12"
kubeVersion: ">= 1.30.0-0"
