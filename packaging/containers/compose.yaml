# Three members with Docker Compose. doc/install.md has the commands that form the cluster.
name: microcluster

x-member: &member
  image: ${IMAGE:-localhost/microclusterd:0.3.0}
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    MICROCLUSTERD_LISTEN: 0.0.0.0:9000
  # Passes also while this member waits for the others to be upgraded, or while another one is down. Before a restart,
  # run the same command with --require-quorum, as doc/install.md shows.
  healthcheck:
    test: [CMD, microctl, cluster, upgrade, --wait, 4s]
    interval: 5s
    timeout: 10s
    start_period: 1m

# Each service is reachable under its name.
services:
  c1:
    <<: *member
    volumes: [c1:/state]
  c2:
    <<: *member
    volumes: [c2:/state]
  c3:
    <<: *member
    volumes: [c3:/state]

volumes:
  c1:
  c2:
  c3:
