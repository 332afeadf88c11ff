#: also over.yml
include: [a.yml]
