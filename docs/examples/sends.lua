-- For wrk: each request is a message of 100 characters under a transaction id of its own.
local body = '{"text":"' .. string.rep("x", 100) .. '"}'
local run, sent = os.time(), 0

function request()
    sent = sent + 1
    return wrk.format("PUT", wrk.path .. "/wrk-" .. run .. "-" .. sent, nil, body)
end
