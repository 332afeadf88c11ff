services:
  a: {image: x, command: 'a b\tc "d\ne" ''f\ng'' h\ri "j\tk" l\\n "m\qn" o\qp'}
