#: env E=1 EMPTY=
services: {a: {image: x, environment: {A: 1, B: , C: true, D: 1.10, E: , F: "", G: 0x10, H: 1e3, J: 2001, K: "a$$b", L: null, M: 017, N: 1_000}}, b: {image: x, environment: [A=1, B, E, "C=a=b", "D=", "A=2"]}}
