# Weir's container image, which contains only the files that `deploy/rootfs` has assembled.
#
#   cargo xtask dist && docker build -t weir target/dist/image

FROM scratch
COPY system /
# A new volume inherits the owner of its mount point, so these directories belong to the servers' user.
COPY --chown=10001:10001 data /var/lib/weir
ENV PATH=/usr/local/bin
USER 10001:10001
WORKDIR /var/lib/weir
CMD ["weir", "help"]
