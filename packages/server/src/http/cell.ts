/** /v1/cluster/requests: requests of operators to a cell. Any node accepts them and forwards them to the leader. */
import { type CellAnswer, cellAnswerSchema, type CellRequest, cellRequestSchema } from "../api/cell-requests.ts";
import { problems } from "../clients/http-problem.ts";
import type { HttpApplication } from "./application.ts";

export function registerCell(
  application: HttpApplication,
  operate: (request: CellRequest) => Promise<CellAnswer>,
): void {
  application.route({
    method: "POST",
    url: "/v1/cluster/requests",
    schema: {
      summary: "Change the nodes of the cell, or its leader",
      operationId: "changeCell",
      tags: ["node"],
      body: cellRequestSchema,
      response: { 200: cellAnswerSchema, ...problems },
    },
    handler: (request) => operate(request.body),
  });
}
