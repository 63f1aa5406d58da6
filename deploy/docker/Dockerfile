# An image with this one program, run by a user without rights. Build it from the top folder:
#
#   docker build --tag chickadee --file deploy/docker/Dockerfile .
#
# The ports are open to the container's network. So the node needs its secret and the clients' password
# in /run/secrets, and does not start without them. Every setting is a variable, such as
# CHICKADEE_MEMORY_LIMIT: see the page on settings in the manual.
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
# Static, so that the image needs no C library. The target is named because the flag would else reach
# procedural macros, which cannot be static.
RUN target=$(rustc -vV | sed -n 's/^host: //p') \
    && RUSTFLAGS="-C target-feature=+crt-static" \
        cargo build --profile packaged --locked --target "$target" \
    && install -D --strip "target/$target/packaged/chickadee" /image/usr/bin/chickadee \
    && mkdir /data

FROM scratch
COPY --from=build /image/ /
COPY --from=build --chown=65532:65532 /data /var/lib/chickadee
USER 65532:65532
ENV PATH=/usr/bin
ENV STATE_DIRECTORY=/var/lib/chickadee
ENV CREDENTIALS_DIRECTORY=/run/secrets
ENV CHICKADEE_GOSSIP_LISTEN=0.0.0.0:7400
ENV CHICKADEE_PEER_LISTEN=0.0.0.0:7401
ENV CHICKADEE_CLIENT_LISTEN=0.0.0.0:6379
ENV CHICKADEE_CLIENT_CLUSTER_LISTEN=0.0.0.0:16379
ENV CHICKADEE_ADMIN_LISTEN=0.0.0.0:9400
EXPOSE 6379 16379 7400/udp 7401/udp 9400
VOLUME /var/lib/chickadee
# On SIGTERM a node hands its slots over. It keeps its data and its place for its next start.
STOPSIGNAL SIGTERM
# Exit codes: 0 ready, 1 not ready yet, 3 not reachable.
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s --retries=3 CMD ["/usr/bin/chickadee", "status"]
ENTRYPOINT ["/usr/bin/chickadee"]
CMD ["serve"]
