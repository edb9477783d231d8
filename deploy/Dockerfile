# Weir's image: what `deploy/rootfs` has gathered, and nothing else.
#
#   cargo xtask dist && docker build -t weir target/dist/image

FROM scratch
COPY system /
# Volumes that are mounted below this begin as its directories are, which belong to the user.
COPY --chown=10001:10001 data /var/lib/weir
ENV PATH=/usr/local/bin
USER 10001:10001
WORKDIR /var/lib/weir
CMD ["weir", "help"]
