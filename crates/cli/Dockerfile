# The command quorumlock, as a static program on Alpine:
#
#     docker build -f crates/cli/Dockerfile -t quorumlock .
#     docker run --rm quorumlock --help
#
# It passes signals on to its child, so the container needs no other init. To have the command in an image
# of your own: COPY --from=quorumlock /usr/local/bin/quorumlock /usr/local/bin/
FROM docker.io/library/rust:1-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /src
COPY . .
RUN CARGO_PROFILE_RELEASE_STRIP=true cargo build --locked --release --package quorumlock-cli

FROM docker.io/library/alpine:3
COPY --from=build /src/target/release/quorumlock /usr/local/bin/
USER nobody
ENTRYPOINT ["quorumlock"]
