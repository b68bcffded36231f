/** A form for one change: it shows the equivalent command line, a button to confirm, and then the result. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { titleId } from "./dialogs.tsx";
import { Command } from "./parts.tsx";
import { RequestFailed } from "./server.ts";

export interface ActionProps {
  /** The label of the button. */
  readonly name: string;
  readonly title: string;
  /** The equivalent command line. Undefined while a required field is not filled in. */
  readonly command: string | undefined;
  /** Makes the change. Resolves to a description of the result, or rejects with the server's error. */
  readonly run: () => Promise<string>;
  /** Input fields, or an explanation of the change. */
  readonly children?: ComponentChildren;
}

/** The first click of a double click may have put another button under the pointer, such as the one that confirms. */
function ignoreSecondClick(event: MouseEvent): void {
  if (event.detail <= 1) return;
  event.preventDefault();
  event.stopPropagation();
}

/** The content of a dialog that confirms and makes one change. */
export function Action({ name, title, command, run, children }: ActionProps): JSX.Element {
  const [state, setState] = useState<"asking" | "running" | { readonly text: string; readonly isError: boolean }>(
    "asking",
  );
  const close = useRef<HTMLButtonElement>(null);
  // `state` changes only with the next rendering, which may come after a second click.
  const isSent = useRef(false);
  const send = (event: SubmitEvent): void => {
    event.preventDefault();
    if (isSent.current) return;
    isSent.current = true;
    setState("running");
    run().then(
      (text) => setState({ text, isError: false }),
      (error: unknown) => {
        isSent.current = false;
        const lost = "The node did not respond, so the change may or may not have been applied. Try again.";
        setState({ text: error instanceof RequestFailed ? error.message : lost, isError: true });
      },
    );
  };
  const isDone = typeof state === "object" && !state.isError;
  // The button that had the focus is gone.
  useEffect(() => {
    if (isDone) close.current?.focus();
  }, [isDone]);
  return (
    <form onSubmit={send}>
      <h2 id={titleId}>{title}</h2>
      {!isDone && children}
      {command !== undefined && (
        <p>
          <Command text={command} />
        </p>
      )}
      {typeof state === "object" && (
        <p role={state.isError ? "alert" : "status"} class={state.isError ? "empty" : undefined}>
          {state.text}
        </p>
      )}
      <div class="buttons" onClickCapture={ignoreSecondClick}>
        <button ref={close} type="button" onClick={(event) => event.currentTarget.closest("dialog")?.close()}>
          {isDone ? "Close" : "Cancel"}
        </button>
        {!isDone && (
          <button type="submit" aria-disabled={state === "running"} disabled={command === undefined}>
            {name}
          </button>
        )}
      </div>
    </form>
  );
}
