/** What one read of an HTTP connection may cost the server. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { type AddressInfo, connect } from "node:net";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { CountedResponse, inTurn, parseInSlices, refuseLaterRequests } from "../src/clients/http-turns.ts";

/** Sends `input` in one piece. Returns the server's answer, and the number of requests that it has parsed. */
async function exchange(input: string, answer: (request: IncomingMessage, response: ServerResponse) => void) {
  let parsed = 0;
  const server = createServer({ ServerResponse: CountedResponse }, (request, response) => {
    parsed++;
    inTurn(request, response, () => answer(request, response));
  });
  parseInSlices(server, false);
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  socket.write(input);
  const said = await text(socket);
  return { said, parsed };
}

const smallest = "GET / HTTP/1.1\r\nHost:a\r\n\r\n";

test("of two thousand requests in one read, few are parsed after the refusal, and none is executed", async () => {
  const { said, parsed } = await exchange(smallest.repeat(2000), (request, response) => {
    refuseLaterRequests(request.socket);
    response.end();
  });
  expect(said.match(/HTTP\/1.1 \d+/g)).toEqual(["HTTP/1.1 200", "HTTP/1.1 503"]);
  expect(parsed).toBeLessThanOrEqual(40);
});

test("a body that pauses the socket within a read arrives whole, and so does the next request", async () => {
  const body = Array.from({ length: 40_000 }, (_, n) => n).join();
  const post = `POST / HTTP/1.1\r\nHost:a\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
  const bodies: string[] = [];
  const answer = async (request: IncomingMessage, response: ServerResponse) => {
    if (request.method === "POST") await once(request.socket, "pause");
    bodies.push(await text(request));
    response.end();
  };
  await exchange(`${post}GET / HTTP/1.1\r\nHost:a\r\nConnection: close\r\n\r\n`, (...both) => void answer(...both));
  expect(bodies).toEqual([body, ""]);
});
