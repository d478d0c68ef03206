# docker build -t logeion:local .
# docker run --init --stop-timeout 600 -p 127.0.0.1:9092:9092 -v logeion:/var/lib/logeion logeion:local
ARG BASE=python:3.15-slim

FROM ${BASE} AS build
RUN command -v cc || (apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev)
COPY . /src
RUN python3 -m venv /opt/logeion && LOGEION_BUILD=compiled /opt/logeion/bin/pip install --no-cache-dir '/src[schemas,s3]'

FROM ${BASE}
COPY --from=build /opt/logeion /opt/logeion
# A new volume gets the owner and mode of its mount point. An arbitrary uid has group 0.
# The volumes of Kafka's images belong to that group, so our user is in it too.
RUN useradd --uid 9092 --user-group --groups 0 --home-dir /var/lib/logeion logeion \
    && install -d -o logeion -g logeion -m 700 /run/logeion \
    && install -d -o logeion -g 0 -m 770 /var/lib/logeion /var/lib/kafka /var/lib/kafka/data \
        /bitnami /bitnami/kafka /bitnami/kafka/data /tmp/kraft-combined-logs /tmp/kafka-logs \
    && ln -s /opt/logeion/bin/logeion /usr/local/bin/logeion
USER 9092
VOLUME /var/lib/logeion
EXPOSE 9092 9645
HEALTHCHECK --interval=10s --start-period=60s \
    CMD ["/opt/logeion/bin/python", "-m", "logeion.console.probe", "/var/lib/logeion", "http://127.0.0.1:9644"]
ENTRYPOINT ["logeion"]
# The defaults are in actors/launch/image_settings.py. As flags or variables, they would override the user's settings.
ENV LOGEION_IMAGE_VOLUME=/var/lib/logeion
CMD ["up", "--image-command"]
