// The web worker of engine.js. It answers its start, and then each call, with events and one result or error.
import { EngineError } from "./errors.js";
import { withFolders } from "./folders.js";
import { startPython } from "./python.js";

const post = (type, value) => postMessage({ type, value });

function fail(error) {
  const { reason, detail, message } = EngineError.from(error);
  post("error", { reason, detail, message });
}

async function start() {
  const pyodide = await startPython((stage) => post("event", stage));
  const boot = pyodide.pyimport("web.python.boot");
  post("event", "self-test");
  post("result", JSON.parse(boot.run_self_tests()));

  self.onmessage = ({ data: { target, request, folders } }) => {
    const call = () => boot.call(target, request, (event) => post("event", JSON.parse(event)));
    try {
      post("result", JSON.parse(withFolders(pyodide, folders, call)));
    } catch (error) {
      fail(error);
    }
  };
}

self.onunhandledrejection = ({ reason }) => fail(reason);
self.onmessageerror = () => fail(new EngineError("unreadable"));
start().catch(fail);
