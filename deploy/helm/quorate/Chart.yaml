apiVersion: v2
name: quorate
description: A highly available workflow scheduler in a single binary
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.27.0-0"
keywords: [workflow, scheduler, cron]
