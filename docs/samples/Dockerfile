# An image with Serf and polity. Put polity's Debian package for the image's architecture next to this file.
# The base can be any image with Debian 12 or newer, such as your application's.
ARG BASE=debian:12-slim
FROM $BASE

COPY polity_*.deb /tmp/
RUN apt-get update \
    && apt-get install -y --no-install-recommends serf /tmp/polity_*.deb \
    && rm -rf /tmp/polity_*.deb /var/lib/apt/lists/*

# The entry point stops on SIGTERM, SIGINT and SIGQUIT. If your base image uses another signal, enable this line:
# STOPSIGNAL SIGTERM
ENTRYPOINT ["polity-entrypoint"]
# Replace this with your application. ENTRYPOINT has cleared the base image's command.
CMD ["sleep", "infinity"]
