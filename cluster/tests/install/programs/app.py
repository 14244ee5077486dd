from flask import Flask, request

app = Flask(__name__)


@app.get("/health")
@app.get("/items/")
def scheme():
    return request.scheme


@app.get("/file")
def file():
    return bytes(40_000_000)
