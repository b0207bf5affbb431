---
namespace: keel
name: cluster
version: 0.13.0
description: Sets up and operates a keel mesh with etcd on Debian servers
readme: README.md
repository: ""
authors: [keel maintainers]
license: [Apache-2.0]
tags: [infrastructure, networking, linux]
