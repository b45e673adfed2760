"""A sink in Python: appends the value of each record to a file, as a line of JSON."""
import json, os, socket, struct, threading

LINES = {"class": "example.Lines", "kind": "sink", "version": "1.0", "config": [
    {"name": "file", "required": True, "documentation": "Where the values go."}]}

def serve(connection):
    stream = connection.makefile("rwb")
    def say(**message):
        text = json.dumps(message).encode()
        stream.write(struct.pack(">I", len(text)) + b"J" + text)
        stream.flush()
    config, file = {}, None
    while header := stream.read(5):
        message = json.loads(stream.read(struct.unpack(">I", header[:4])[0]))
        config = message.get("config", config)
        match message["type"]:
            case "hello": say(type="plugins", plugins=[LINES])
            case "validate": say(type="validated")
            case "start_connector": say(type="started")
            case "task_configs": say(type="task_configs", configs=[config])
            case "start_sink_task":
                file = open(config["file"], "a")
                say(type="started", json_records=True)
            case "open" | "close": say(type="done")
            case "put":
                file.writelines(json.dumps(record["value"]) + "\n" for record in message["records"])
                say(type="done")
            case "pre_commit":  # commit only what is on disk
                file.flush()
                os.fsync(file.fileno())
                say(type="committable", offsets=message["offsets"])
            case "stop": say(type="stopped")

server = socket.socket(fileno=0)
first, _ = server.accept()
def serve_others():
    while True: threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()
threading.Thread(target=serve_others, daemon=True).start()
serve(first)  # ends with the worker, and the program with it
