module driver

go 1.27

require leasehold v0.0.0

replace leasehold => ../../../../clients/go
