services: {a: {build: {context: ., secrets: [s]}}}
secrets: {s: {file: s.txt}}
