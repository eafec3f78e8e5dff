apiVersion: v2
name: flotilla
description: A highly available container registry
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
