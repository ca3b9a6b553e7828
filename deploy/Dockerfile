# Build from the root of the repository: docker build -f deploy/Dockerfile -t telegraft .
FROM python:3.15-slim-bookworm AS build
COPY . /src
RUN python -m venv /opt/telegraft \
 && /opt/telegraft/bin/pip install --no-cache-dir --constraint /src/constraints.txt '/src[push]'

FROM python:3.15-slim-bookworm
# New Docker volumes take the owner of these two directories.
RUN groupadd --gid 10001 telegraft \
 && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /var/lib/telegraft --shell /usr/sbin/nologin telegraft \
 && install -d -o 10001 -g 10001 -m 0700 /var/lib/telegraft /srv/certs
COPY --from=build /opt/telegraft /opt/telegraft
COPY deploy/healthcheck.py /opt/telegraft/healthcheck.py

ENV PATH=/opt/telegraft/bin:$PATH \
    TELEGRAFT_DATA_DIR=/var/lib/telegraft/data \
    TELEGRAFT_HTTP=0.0.0.0:8101 \
    TELEGRAFT_PEER=0.0.0.0:9101
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
WORKDIR /var/lib/telegraft
VOLUME /var/lib/telegraft
EXPOSE 8101 9101

HEALTHCHECK --interval=10s --timeout=5s --start-period=5m CMD ["python", "/opt/telegraft/healthcheck.py"]
ENTRYPOINT ["telegraft"]
CMD ["node", "--bootstrap"]
