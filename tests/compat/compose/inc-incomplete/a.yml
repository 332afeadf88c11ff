services: {a: {user: u, secrets: [s]}}
secrets: {s: {file: f}}
