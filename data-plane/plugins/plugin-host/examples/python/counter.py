"""A source in Python: counts up from where it was, a number a record."""
import json, socket, struct, threading, time

COUNTER = {"class": "example.Counter", "kind": "source", "version": "1.0", "config": [
    {"name": "topic", "required": True, "documentation": "Where the numbers go."}]}

def serve(connection):
    stream = connection.makefile("rwb")
    def say(**message):
        text = json.dumps(message).encode()
        stream.write(struct.pack(">I", len(text)) + b"J" + text)
        stream.flush()
    config, number = {}, 0
    while header := stream.read(5):
        message = json.loads(stream.read(struct.unpack(">I", header[:4])[0]))
        config = message.get("config", config)
        match message["type"]:
            case "hello": say(type="plugins", plugins=[COUNTER])
            case "validate": say(type="validated")
            case "start_connector": say(type="started")
            case "task_configs": say(type="task_configs", configs=[config])
            case "start_source_task": say(type="read_offsets", partitions=[{"counter": "1"}])
            case "offsets":
                number = (message["offsets"][0] or {"last": 0})["last"]
                say(type="started")
            case "poll":
                time.sleep(0.01)  # a stop waits for this poll, so keep it short
                number += 1
                say(type="records", records=[{"topic": config["topic"], "value": number,
                    "source_partition": {"counter": "1"}, "source_offset": {"last": number}}])
            case "stop": say(type="stopped")

server = socket.socket(fileno=0)
first, _ = server.accept()
def serve_others():
    while True: threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()
threading.Thread(target=serve_others, daemon=True).start()
serve(first)  # ends with the worker, and the program with it
