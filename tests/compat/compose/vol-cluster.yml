services: {a: {image: x, volumes: [{type: cluster, source: cc, target: /c}]}}
volumes: {cc: {}}
