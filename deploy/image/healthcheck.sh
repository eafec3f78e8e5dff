#!/bin/sh
exec flotilla ready
