/** A client of `GET /v1/events` for tests. */
import { until } from "@quipu/testkit/fixtures/until";
import { expect } from "vitest";

export interface StreamEvent {
  readonly event: string;
  readonly data: Readonly<Record<string, unknown>>;
}

export class EventStream {
  readonly events: StreamEvent[] = [];
  /** As a browser remembers it. */
  lastId = "";
  hasEnded = false;
  readonly #abort = new AbortController();

  static async open(url: string, headers: Readonly<Record<string, string>> = {}): Promise<EventStream> {
    const stream = new EventStream();
    const response = await fetch(url, { headers, signal: stream.#abort.signal });
    expect(response.status, `${url}: ${response.status === 200 ? "" : await response.text()}`).toBe(200);
    expect(response.headers.get("content-type")).toBe("text/event-stream; charset=utf-8");
    void stream.#read(response.body as ReadableStream<Uint8Array>);
    await until(() => stream.lastId !== "" || stream.events.length > 0);
    return stream;
  }

  /** The values of the changes so far, as `key=value`. */
  get changes(): readonly string[] {
    return this.events.flatMap(({ event, data }) =>
      event === "change" ? [`${String(data["key"])}=${String(data["value"])}`] : [],
    );
  }

  close(): void {
    this.#abort.abort();
  }

  async #read(body: ReadableStream<Uint8Array>): Promise<void> {
    const decoder = new TextDecoder();
    let text = "";
    try {
      for await (const chunk of body) {
        text += decoder.decode(chunk, { stream: true });
        const blocks = text.split("\n\n");
        text = blocks.pop() ?? "";
        for (const block of blocks) this.#take(block);
      }
    } catch {
      // The connection was lost, or closed here.
    }
    this.hasEnded = true;
  }

  #take(block: string): void {
    const fields = new Map(block.split("\n").map((line) => line.split(/: (.*)/s) as [string, string]));
    this.lastId = fields.get("id") ?? this.lastId;
    const data = fields.get("data");
    if (data === undefined) return;
    this.events.push({ event: fields.get("event") ?? "message", data: JSON.parse(data) as StreamEvent["data"] });
  }
}
