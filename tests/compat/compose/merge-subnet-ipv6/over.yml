networks: {n: {ipam: {config: [{subnet: "fd00::/64"}]}}}
