/** The choices that a restore leaves to the operator: how far ONLYUP counters jump, and whether users can log in. */
import { createInterface } from "node:readline";
import type { RestoreBackupOptions } from "@quipu/backup";
import { invalidConfiguration } from "@quipu/core";
import { countOf } from "@quipu/platform/terminal/table";
import { problemOfSkip, type Skip } from "@quipu/state";
import { revokingAllTokens, type UserAccess, usersIn } from "quipudb/users/users";

export type UsersChoice = "keep" | "disable";

export interface ChoiceFlags {
  readonly skip?: Skip;
  readonly users?: UsersChoice;
  readonly acceptRepeatedNumbers?: boolean;
}

interface Terminal {
  readonly input: NodeJS.ReadableStream & { readonly isTTY?: boolean };
  readonly output: NodeJS.WritableStream & { readonly isTTY?: boolean };
}

export class RestoreChoices {
  /** The users as of the restored moment. */
  users: readonly UserAccess[] = [];
  usersChoice: UsersChoice | undefined;
  readonly skip: Skip;
  readonly #mayRaiseLevel: boolean;
  readonly #terminal: Terminal;

  constructor(
    { skip = {}, users, acceptRepeatedNumbers = false }: ChoiceFlags,
    terminal: Terminal = { input: process.stdin, output: process.stderr },
  ) {
    this.skip = skip;
    this.usersChoice = users;
    this.#mayRaiseLevel = !acceptRepeatedNumbers;
    this.#terminal = terminal;
  }

  /** The options of a restore with these choices. It rejects with INVALID_CONFIGURATION if one is needed and missing. */
  get options(): Required<Pick<RestoreBackupOptions, "skip" | "mayRaiseLevel" | "prepareSystem">> {
    return {
      skip: this.skip,
      mayRaiseLevel: this.#mayRaiseLevel,
      prepareSystem: async (machine, onlyUp) => {
        this.users = usersIn(machine);
        const ofSkip = problemOfSkip(this.skip, onlyUp);
        if (ofSkip === undefined && this.#lacksUsersChoice) this.usersChoice = await this.#ask();
        const ofUsers = this.#lacksUsersChoice ? `${this.#risk} Add --users keep or --users disable` : undefined;
        const problems = [ofSkip, ofUsers].filter((each) => each !== undefined);
        if (problems.length > 0)
          throw invalidConfiguration(`${problems.join(".\n")}.\nRun the command again to finish`);
        return this.users.length > 0 && this.usersChoice === "disable" ? [revokingAllTokens(machine)] : [];
      },
    };
  }

  get #lacksUsersChoice(): boolean {
    return this.users.length > 0 && this.usersChoice === undefined;
  }

  get #risk(): string {
    const risk = "If you keep them, their tokens work again, even those that were revoked later.";
    return `The data has ${countOf(this.users.length, "user")}. ${risk} If you disable them, each needs a new token.`;
  }

  /** Resolves to undefined if there is no terminal, or its input ends. */
  async #ask(): Promise<UsersChoice | undefined> {
    const { input, output } = this.#terminal;
    if (input.isTTY !== true || output.isTTY !== true) return undefined;
    const question = "Keep or disable the users? [keep/disable] ";
    output.write(`\n${this.#risk}\n${question}`);
    // The terminal itself edits the line, so that Ctrl-C reaches the process and the restore cleans up.
    const lines = createInterface({ input, terminal: false });
    try {
      for await (const line of lines) {
        const answer = line.trim().toLowerCase();
        if (answer === "keep" || answer === "disable") return answer;
        output.write(question);
      }
      return undefined;
    } finally {
      lines.close();
    }
  }
}
