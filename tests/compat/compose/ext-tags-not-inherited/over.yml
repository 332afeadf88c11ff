services:
  a: {user: !reset null, labels: !override [b=2], ports: !override ["2:2"]}
  b: {extends: a}
