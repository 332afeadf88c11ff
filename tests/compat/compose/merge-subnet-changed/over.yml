networks: {n: {ipam: {config: [{subnet: 10.2.0.0/24}]}}}
