# Builds Pico from a checkout: docker build --file docs/deploy/compose/Dockerfile --tag pico .
# The paths and the user are those of the released image, which ../package builds.
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --release --locked --package pico && strip -o /pico target/release/pico && \
    python3 docs/deploy/notices.py "$(rustc --print host-tuple)" >/LICENSES.txt

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /pico /usr/bin/pico
COPY --from=build /LICENSES.txt /usr/share/doc/pico/LICENSES.txt
# A new volume at /data inherits this owner.
RUN install --directory --owner 65532 --group 65532 --mode 700 /data
USER 65532:65532
WORKDIR /data
ENTRYPOINT ["/usr/bin/pico"]
