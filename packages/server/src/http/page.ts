/**
 * Serves the node's web page (`packages/page`): three files, from memory. They are the same for everybody, and contain
 * no data.
 */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { QuipuError } from "@quipu/core";
import type { FastifyReply, FastifyRequest } from "fastify";
import type { HttpApplication } from "./application.ts";

/**
 * The folders in which scripts/bundle.ts may have put the files. The first path works from `src/http` and `dist/http`,
 * the second from the bundle.
 */
const folders = ["../../bundle/page/", "./page/"].map((path) => new URL(path, import.meta.url));

const types = {
  "index.html": "text/html; charset=utf-8",
  "page.js": "text/javascript; charset=utf-8",
  "page.css": "text/css; charset=utf-8",
} as const;

/**
 * Allows only this server's own files and requests. No other page may embed this one in a frame, which prevents
 * clickjacking.
 */
const contentPolicy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  "img-src 'self' data:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
].join("; ");

const headers = {
  // The browser revalidates its copy each time, so it never mixes files of two versions.
  "cache-control": "no-cache",
  "content-security-policy": contentPolicy,
  "x-content-type-options": "nosniff",
  "referrer-policy": "no-referrer",
  vary: "accept-encoding",
};

interface PageFile {
  readonly plain: Buffer;
  readonly compressed: Buffer;
  readonly tag: string;
}

export function registerPage(application: HttpApplication): void {
  const files = new Map<keyof typeof types, PageFile>();
  const fileOf = (name: keyof typeof types): PageFile => {
    const file = files.get(name) ?? load(name);
    files.set(name, file);
    return file;
  };
  const serve = (path: string, name: keyof typeof types): void => {
    application.get(path, { schema: { hide: true } }, (request, reply) =>
      send(request, reply, fileOf(name), types[name]),
    );
  };
  serve("/", "index.html");
  serve("/page.js", "page.js");
  serve("/page.css", "page.css");
}

function send(
  request: FastifyRequest,
  reply: FastifyReply,
  { plain, compressed, tag }: PageFile,
  type: string,
): FastifyReply {
  const isCompressed = /\bgzip\b/.test(request.headers["accept-encoding"] ?? "");
  const etag = `"${tag}${isCompressed ? "-gzip" : ""}"`;
  void reply.headers({ ...headers, etag });
  if (request.headers["if-none-match"] === etag) return reply.status(304).send();
  if (isCompressed) void reply.header("content-encoding", "gzip");
  return reply.type(type).send(isCompressed ? compressed : plain);
}

function load(name: string): PageFile {
  for (const folder of folders) {
    try {
      const plain = readFileSync(new URL(name, folder));
      const tag = createHash("sha256").update(plain).digest("base64url").slice(0, 22);
      return { plain, compressed: gzipSync(plain, { level: 9 }), tag };
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    }
  }
  throw new QuipuError("NOT_FOUND", "the dashboard was not built; run npm run build and restart the server");
}
