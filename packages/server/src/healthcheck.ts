/**
 * Exits with 0 if the server in this container answers GET /healthz. It is the HEALTHCHECK of the images, which have no
 * curl.
 */
import http from "node:http";
import https from "node:https";

const port = process.env["QUIPU_HTTP_PORT"] ?? "7380";
const { get } = process.env["QUIPU_TLS"] === undefined ? http : https;
// The server's own certificate need not name 127.0.0.1, and nothing secret is sent.
const options = { host: "127.0.0.1", port, path: "/healthz", rejectUnauthorized: false, timeout: 4_000 };
const request = get(options, ({ statusCode }) => {
  process.exit(statusCode === 200 ? 0 : 1);
});
request.on("timeout", () => process.exit(1));
request.on("error", () => process.exit(1));
