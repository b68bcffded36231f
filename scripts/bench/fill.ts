/** Fills a server with pipelined commands. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";

const pipelined = 10_000;

/** Sends `count` commands in pipelines, and waits for all replies. Throws if one is an error. */
export async function fill(
  port: number,
  count: number,
  command: (index: number) => string,
  linesPerReply = 1,
): Promise<void> {
  const socket: Socket = connect(port, "127.0.0.1");
  socket.setEncoding("latin1");
  await once(socket, "connect");
  let lines = 0;
  let lastCharacter = "\n";
  let error: string | undefined;
  let wake: (() => void) | undefined;
  socket.on("data", (text: string) => {
    for (let at = text.indexOf("\n"); at !== -1; at = text.indexOf("\n", at + 1)) lines += 1;
    error ??= /\n(-.*)/.exec(lastCharacter + text)?.[1];
    lastCharacter = text.slice(-1);
    wake?.();
  });
  for (let sent = 0; sent < count;) {
    const until = Math.min(sent + pipelined, count);
    let text = "";
    for (; sent < until; sent++) text += command(sent);
    socket.write(text, "latin1");
    while (lines < sent * linesPerReply && error === undefined)
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    if (error !== undefined) throw new Error(`the server answered: ${error}`);
  }
  socket.destroy();
}

export const sixteenByteKey = (index: number): string => `c:${String(index).padStart(14, "0")}`;
