services:
  a: {image: x, depends_on: {b: {condition: service_started, required: "${R:-false}"}}, env_file: [{path: no.env, required: "${R:-false}"}]}
  b: {image: x}
