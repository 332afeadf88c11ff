secrets: {s: {external: true}}
configs: {c: {external: true}}
