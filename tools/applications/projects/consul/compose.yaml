services:
  consul:
    image: stackyard/consul:1
    # Without -bind, Consul starts only if it has exactly one private address.
    command: agent -server -bootstrap-expect=1 -node=server1 -client=0.0.0.0 -data-dir=/consul/data
    restart: always
    ports:
      - "8500:8500"
    volumes:
      - data:/consul/data
  peer:
    image: stackyard/test:1

volumes:
  data:
