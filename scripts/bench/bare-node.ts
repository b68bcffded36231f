/**
 * One process of the least that three nodes must do for a write (bare-cluster.ts): the leader passes the bytes on, each
 * syncs them, and the leader answers when two have them. Arguments: the file, and for the leader the ports of the others.
 */
import { once } from "node:events";
import { fdatasyncSync, openSync, writeSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** The file is written ahead, as a segment of the log is, so that a sync changes no metadata. */
const fileBytes = 16 * 1024 * 1024;
const [name = "", ...ports] = process.argv.slice(2);
const file = openSync(name, "w");
writeSync(file, new Uint8Array(fileBytes));
fdatasyncSync(file);

let position = 0;
let writes = 0;
let client: Socket | undefined;
/** The bytes that the fastest follower has confirmed. */
let confirmed = 0;

const followers = ports.map((port) => {
  let received = 0;
  return connect({ port: Number(port), host: "127.0.0.1", noDelay: true }).on("data", (chunk: Buffer) => {
    received += chunk.length;
    if (received <= confirmed) return;
    confirmed = received;
    if (confirmed === writes) client?.write(chunk);
  });
});

const server = createServer({ noDelay: true }, (socket) => {
  client = socket;
  socket.on("error", () => undefined);
  socket.on("data", (chunk: Buffer) => {
    writes += chunk.length;
    for (const follower of followers) follower.write(chunk);
    writeSync(file, chunk, 0, chunk.length, position);
    position = (position + 512) % fileBytes;
    fdatasyncSync(file);
    if (followers.length === 0) socket.write(chunk);
  });
}).listen(0, "127.0.0.1");
await once(server, "listening");
process.send?.((server.address() as AddressInfo).port);
