FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked --all-features --package coordinator-cli

FROM debian:bookworm-slim
# Add the packages that your jobs need.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates tzdata \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --create-home --uid 10001 coordinator
COPY --from=build /source/target/release/coordinator /usr/local/bin/
COPY examples/deploy/crontab /etc/coordinator/crontab
USER 10001
WORKDIR /home/coordinator
RUN coordinator cron --check /etc/coordinator/crontab
ENTRYPOINT ["coordinator", "cron", "--wait-for-store", "5m", "--drain-timeout", "10m", "--kill-after", "30s"]
CMD ["/etc/coordinator/crontab"]
