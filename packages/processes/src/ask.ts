/** Probes of servers: each sends one text over a new connection and reads the answer, without a client library. */
import { connect } from "node:net";

/** The timeout for an answer from a server that hangs. It is short, because probes are repeated. */
const answerTimeoutMs = 1_000;

/** Sends `text`, and resolves to the answer as soon as `isWhole` accepts it or the server closes the connection. */
export function ask(port: number, text: string, isWhole: (answer: string) => boolean = () => false): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = "";
    const socket = connect(port, "127.0.0.1", () => socket.write(text));
    socket.setEncoding("latin1");
    socket.setTimeout(answerTimeoutMs, () => socket.destroy(new Error(`no answer within ${answerTimeoutMs} ms`)));
    socket.on("data", (part: string) => {
      answer += part;
      if (isWhole(answer)) socket.destroy();
    });
    socket.once("error", reject);
    socket.once("close", () => resolve(answer));
  });
}

/** Resolves to true if a server listens on the port. */
export function accepts(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", () => resolve(false));
  });
}

/**
 * Sends a Redis command and resolves to the raw reply, which must be one line or one string of at most a few kilobytes.
 */
export function askRedis(port: number, command: string): Promise<string> {
  return ask(port, `${command}\r\n`, (answer) => {
    const end = answer.indexOf("\r\n");
    const length = answer.startsWith("$") ? Number(answer.slice(1, end)) : -1;
    return end !== -1 && (length < 0 || answer.length >= end + 2 + length + 2);
  });
}
