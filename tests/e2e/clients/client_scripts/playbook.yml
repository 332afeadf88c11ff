# Run twice by test_client_tools.py, the second time without questions: nothing may change then.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    docker_host: "{{ lookup('env', 'DOCKER_HOST') }}"
  module_defaults:
    group/community.docker.docker:
      docker_host: "{{ lookup('env', 'DOCKER_HOST') }}"
  tasks:
    - community.docker.docker_swarm_info: {nodes: true, services: true, tasks: true}
      register: swarm
      tags: question
    - ansible.builtin.assert:
        that: [swarm.docker_swarm_active, swarm.docker_swarm_manager, swarm.nodes | length == 3]
      tags: question
    - community.docker.docker_node_info: {}
      register: nodes
    - community.docker.docker_node:
        hostname: "{{ (nodes.nodes | selectattr('Description.Hostname', 'eq', 'h2') | first).ID }}"
        labels: {zone: a}
    - community.docker.docker_secret: {name: ansible_secret, data: topsecret}
      register: secret
    - community.docker.docker_config: {name: ansible_config, data: "setting=1\n"}
      register: config
    - community.docker.docker_network: {name: ansible_net, driver: overlay, attachable: true}
    - community.docker.docker_swarm_service:
        name: ansible_web
        image: stackyard/test:1
        resolve_image: false
        replicas: 2
        env: {A: "1"}
        labels: {tier: front}
        stop_grace_period: 1s
        placement: {constraints: ["node.platform.os == linux"]}
        secrets: [{secret_id: "{{ secret.secret_id }}", secret_name: ansible_secret, filename: s}]
        configs: [{config_id: "{{ config.config_id }}", config_name: ansible_config, filename: /c}]
        update_config: {parallelism: 2, delay: 1s, order: start-first}
        restart_config: {condition: on-failure, delay: 2s}
        limits: {memory: 64M}
    - community.docker.docker_swarm_service_info: {name: ansible_web}
      register: service
      tags: question
    - ansible.builtin.assert:
        that: [service.exists, service.service.Spec.Mode.Replicated.Replicas == 2]
      tags: question
    - community.docker.docker_stack:
        name: ansible_stack
        resolve_image: never
        compose:
          - version: "3.8"
            services: {idle: {image: "stackyard/test:1", deploy: {endpoint_mode: dnsrr}}}
    - community.docker.docker_stack_info: {}
      register: stacks
      tags: question
    - ansible.builtin.assert:
        that: "stacks.results | map(attribute='Name') | list == ['ansible_stack']"
      tags: question
    - community.docker.docker_stack_task_info: {name: ansible_stack}
      tags: question
