/** @file A reverse proxy that serves a JobManager below a path prefix, and rejects all other paths. */

import { once } from "node:events";
import { createServer, request } from "node:http";
import { pipeline } from "node:stream";

const PREFIX = "/tools/weir/";

/** Starts the proxy. It forwards the requests that `losesResponse` selects, but answers them with status 502. */
export async function startProxy(origin) {
  const proxy = { url: "", losesResponse: () => false };
  const server = createServer((incoming, outgoing) => {
    const { url, method } = incoming;
    const headers = { ...incoming.headers, "x-forwarded-for": incoming.socket.remoteAddress };
    if (!url.startsWith(PREFIX)) return outgoing.writeHead(404).end();
    const forwarded = request(
      `${origin}/${url.slice(PREFIX.length)}`,
      { method, headers, agent: false },
      (response) => {
        if (proxy.losesResponse(incoming)) outgoing.writeHead(502).end();
        else pipeline(response, outgoing.writeHead(response.statusCode, response.headers), () => {});
      },
    );
    forwarded.on("error", () => outgoing.destroy());
    outgoing.on("close", () => forwarded.destroy());
    return incoming.pipe(forwarded);
  });
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  proxy.url = `http://127.0.0.1:${server.address().port}${PREFIX}`;
  return proxy;
}
