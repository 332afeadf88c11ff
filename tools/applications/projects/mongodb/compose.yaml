x-member: &member
  image: stackyard/mongo:1
  command: mongod --replSet rs0 --bind_ip_all --wiredTigerCacheSizeGB 0.25
  restart: always
  healthcheck:
    test: [CMD, python3, -c, "import pymongo; pymongo.MongoClient().admin.command('replSetGetStatus')"]
    interval: 10s
    retries: 30

services:
  mongo1:
    <<: *member
    volumes: ["data1:/data/db"]
    # Tutorials let this check found the replica set. They use mongosh, which the image lacks.
    healthcheck:
      test:
        - CMD
        - python3
        - -c
        - |
          import pymongo
          admin = pymongo.MongoClient().admin
          try:
              admin.command("replSetGetStatus")
          except pymongo.errors.OperationFailure:
              hosts = ["mongo1:27017", "mongo2:27017", "mongo3:27017"]
              members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
              admin.command("replSetInitiate", {"_id": "rs0", "members": members})
      interval: 10s
      retries: 30
    depends_on: [mongo2, mongo3]
  mongo2:
    <<: *member
    volumes: ["data2:/data/db"]
  mongo3:
    <<: *member
    volumes: ["data3:/data/db"]

volumes:
  data1: {x-stack: {backups: 1}}
  data2: {x-stack: {backups: 1}}
  data3: {x-stack: {backups: 1}}
