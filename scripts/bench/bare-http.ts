/**
 * The floor for a counter over HTTP in Node.js: `node:http`, JSON in and out, and one sync for each turn of the event loop.
 * Its arguments are a file and a port.
 */
import { fdatasyncSync, openSync, writeSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";

const [path = "", port] = process.argv.slice(2);
const fileBytes = 64 * 1024 * 1024;
const file = openSync(path, "w");
// A sync within the file's length needs no metadata.
writeSync(file, Buffer.alloc(fileBytes));
fdatasyncSync(file);

const counters = new Map<string, number>();
let waiting: { readonly key: string; readonly delta: number; readonly response: ServerResponse }[] = [];
let offset = 0;

function flush(): void {
  const all = waiting;
  waiting = [];
  offset = (offset + writeSync(file, all.map(({ key }) => key).join(" "), offset)) % (fileBytes - 1024 * 1024);
  fdatasyncSync(file);
  for (const { key, delta, response } of all) {
    const value = (counters.get(key) ?? 0) + delta;
    counters.set(key, value);
    response.setHeader("content-type", "application/json").end(JSON.stringify({ key, value: String(value) }));
  }
}

createServer((request, response) => {
  let body = "";
  request.on("data", (text: Buffer) => (body += text.toString()));
  request.on("end", () => {
    const delta = Number((JSON.parse(body) as { readonly delta: string }).delta);
    if (waiting.push({ key: request.url ?? "", delta, response }) === 1) setImmediate(flush);
  });
}).listen(Number(port), "127.0.0.1", () => process.stdout.write("ready\n"));
