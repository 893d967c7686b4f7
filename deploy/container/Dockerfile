# docker build --file deploy/container/Dockerfile --tag leasehold:0.7.0 .
FROM rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
# This image has no Git. Pass --build-arg LEASEHOLD_COMMIT="$(git rev-parse --short=10 HEAD)" for --version.
ARG LEASEHOLD_COMMIT
RUN cargo build --locked --profile dist --package leasehold

FROM debian:bookworm-slim
COPY --from=build /source/target/dist/leasehold /usr/bin/
COPY LICENSE /usr/share/doc/leasehold/
RUN useradd --uid 10001 --create-home --home-dir /var/lib/leasehold leasehold
# Platforms that assign user ids, such as OpenShift, run the process in group 0.
RUN chgrp 0 /var/lib/leasehold && chmod 770 /var/lib/leasehold
USER 10001
ENV LEASEHOLD_DATA_DIR=/var/lib/leasehold
VOLUME /var/lib/leasehold
EXPOSE 7400 7401 7402 7403
ENTRYPOINT ["/usr/bin/leasehold"]
CMD ["--help"]
