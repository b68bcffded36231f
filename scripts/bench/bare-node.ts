/**
 * One of three processes that do the least that a replicated counter needs (bare-cluster.ts): the sockets and the syncs,
 * without elections, checksums, checkpoints or errors. Node 0 orders the records. Each node syncs and applies them, and
 * answers its own clients, which send one INCR at a time on each connection.
 *
 * Between nodes, a line is a record ("NODE KEY KEY…"), an acknowledgement ("aPOSITION") or a commit ("cPOSITION").
 */
import { fdatasync, fdatasyncSync, openSync, writeSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";

const [fileName = "", syncs, ...numbers] = process.argv.slice(2);
const [me = 0, clientPort = 0, leaderPort = 0] = numbers.map(Number);
const host = "127.0.0.1";

// The file is written ahead, as a segment of the log is, so that a sync changes no metadata.
const file = openSync(fileName, "w");
writeSync(file, Buffer.alloc(32 * 1024 * 1024));
fdatasyncSync(file);

const counters = new Map<string, number>();
/** The clients that wait for a reply, in the order of their keys in this node's records. */
const callers: Socket[] = [];
/** The keys of this node's next record. */
let batch: string[] = [];
/** An applied record is emptied. */
const log: string[] = [];
let applied = 0;
let committed = 0;
let unwritten = "";
let offset = 0;
let isSyncing = false;
const leader = me === 0 ? undefined : connect(leaderPort, host);
/** Only the leader has these two. The number of a node is its index. */
const followers: Socket[] = [];
const synced = [0, 0, 0];

function propose(): void {
  const record = `${me} ${batch.join(" ")}`;
  batch = [];
  if (leader === undefined) append(record);
  else leader.write(`${record}\n`);
}

function append(record: string): void {
  log.push(record);
  unwritten += `${record}\n`;
  if (!isSyncing) setImmediate(sync);
  isSyncing = true;
}

function sync(): void {
  const position = log.length;
  const done = (): void => {
    if (leader === undefined) acknowledge(0, position);
    else leader.write(`a${position}\n`);
    isSyncing = unwritten !== "";
    if (isSyncing) sync();
  };
  followers.forEach((follower) => follower.write(`${unwritten}c${committed}\n`));
  offset += writeSync(file, unwritten, offset);
  unwritten = "";
  if (syncs === "pooled") return fdatasync(file, done);
  fdatasyncSync(file);
  done();
}

function acknowledge(node: number, position: number): void {
  synced[node] = position;
  commit(synced.toSorted((left, right) => left - right)[1] ?? 0);
}

function commit(position: number): void {
  committed = Math.max(committed, position);
  for (; applied < Math.min(committed, log.length); log[applied++] = "") {
    const [node, ...keys] = (log[applied] as string).split(" ");
    const origin = Number(node);
    for (const key of keys) {
      const value = (counters.get(key) ?? 0) + 1;
      counters.set(key, value);
      if (origin === me) callers.shift()?.write(`:${value}\r\n`);
    }
    followers[origin]?.write(`c${applied + 1}\n`);
  }
}

function onText(socket: Socket, receive: (text: string) => void): void {
  socket.setNoDelay(true).setEncoding("latin1");
  socket.on("error", () => undefined).on("data", receive);
}

function onLines(socket: Socket, receive: (line: string) => void): void {
  let rest = "";
  onText(socket, (text) => {
    const lines = (rest + text).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) receive(line);
  });
}

function serveClients(): void {
  createServer((socket) =>
    onText(socket, (command) => {
      callers.push(socket);
      if (batch.push(command.split("\r\n")[4] ?? "") === 1) setImmediate(propose);
    }),
  ).listen(clientPort, host, () => process.stdout.write("ready\n"));
}

/** A follower first sends its number, and is ready when the leader has answered. */
function serveFollower(socket: Socket): void {
  let node = 0;
  onLines(socket, (line) => {
    if (node === 0) {
      node = Number(line);
      followers[node] = socket;
      socket.write("c0\n");
    } else if (line[0] === "a") acknowledge(node, Number(line.slice(1)));
    else append(line);
  });
}

if (leader === undefined) createServer(serveFollower).listen(leaderPort, host, serveClients);
else {
  onLines(leader, (line) => (line[0] === "c" ? commit(Number(line.slice(1))) : append(line)));
  leader.once("data", serveClients).write(`${me}\n`);
}
