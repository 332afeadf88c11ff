services: {a: {image: x, secrets: [s], configs: [c]}}
secrets: {s: {environment: S}}
configs: {c: {environment: S}}
